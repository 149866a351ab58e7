"""Excel workbooks as tables, and price lists as they are downloaded."""

import io
import zipfile

import pytest

from k8slab import Cluster, Workload, read_inputs
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import InstanceCatalogue

NODES = [["Node", "CPU", "Memory (GiB)", "Zone"], ["a", 4, 16.0, "z1"], ["b", 0.1 + 0.2, "512Mi", "z2"]]
PODS = [["Pod", "CPU", "Memory"], ["web", 0.5, "1Gi"]]


@pytest.fixture
def workbook(tmp_path):
    openpyxl = pytest.importorskip("openpyxl")

    def write(merge=None, **sheets):
        book = openpyxl.Workbook()  # its first sheet stays empty
        for title, rows in sheets.items():
            sheet = book.create_sheet(title)
            for row in rows:
                sheet.append(row)
        if merge:
            sheet.merge_cells(merge)
        book.save(tmp_path / "book.xlsx")
        return tmp_path / "book.xlsx"

    return write


@pytest.mark.long
def test_sheet_gives_the_same_cluster_as_csv(workbook):
    text = "node,cpu,memory,zone\na,4,16Gi,z1\nb,300m,512Mi,z1\n"
    path = workbook(merge="E4:E5", Plan=[[], [], *([None, *row] for row in NODES)])
    for source in (path, io.BytesIO(path.read_bytes())):
        assert Cluster.load(source).to_frame().equals(Cluster.load(io.StringIO(text)).to_frame())


@pytest.mark.long
def test_one_workbook_holds_nodes_pods_and_prices(workbook):
    prices = [["Instance type", "vCPUs", "Memory (GiB)", "Price per hour"], ["small", 2, 8, 0.096]]
    path = workbook(Notes=[["Sizing for May"]], Nodes=NODES, Pods=PODS, Prices=prices)
    with pytest.warns(InputWarning, match="read the sheet '(Nodes|Pods|Prices)', and skipped 3 sheets: 'Notes'"):
        (cluster, workload), catalogue = read_inputs(path, path), InstanceCatalogue.load(path)
    assert (list(cluster.names), list(workload.names)) == (["a", "b"], ["web"])
    assert catalogue["small"].price_per_hour == 0.096


@pytest.mark.long
def test_doubtful_workbooks_are_errors_that_name_the_place(workbook):
    with pytest.raises(InputError, match="the sheets 'East' and 'West' fit equally well"):
        Cluster.load(workbook(East=NODES, West=NODES))
    with pytest.raises(InputError, match="line 3, column CPU"):
        Workload.load(workbook(Pods=[*PODS, ["db", "many", "1Gi"]]))
    with pytest.raises(InputError, match="truncated or damaged"):
        Cluster.load(io.BytesIO(workbook(Nodes=NODES).read_bytes()[:-50]))


@pytest.mark.long
def test_formula_is_read_from_its_stored_result(workbook):
    path = workbook(Pods=[PODS[0], ["web", "=1+1", "1Gi"]])
    with pytest.raises(InputError, match="cell B2: the formula has no stored result"):
        Workload.load(path)
    computed = io.BytesIO()
    with zipfile.ZipFile(path) as source, zipfile.ZipFile(computed, "w") as target:
        for name in source.namelist():
            target.writestr(name, source.read(name).replace(b"</f>", b"</f><v>2</v>"))
    assert Workload.load(io.BytesIO(computed.getvalue())).to_frame()["cpu_milli"].tolist() == [2000]


def test_missing_extra_is_named(workbook, monkeypatch):
    monkeypatch.setattr("k8slab.extras.find_spec", lambda name: None)
    with pytest.raises(InputError, match=r"instead of CSV needs the extra 'xlsx'.*openpyxl"):
        Cluster.load(workbook(Nodes=NODES))


@pytest.mark.parametrize("heading", ["On Demand", "Linux On Demand cost", "On-Demand hourly rate"])
def test_price_list_is_read_as_downloaded(tmp_path, heading):
    (tmp_path / "prices.csv").write_text(
        f'"Name","API Name","Instance Memory","vCPUs","{heading}","Windows On Demand cost"\n'
        '"Q1 Nano","t3.nano","0.5 GiB","2 vCPUs     for a    1h 12m    burst","$0.0042 hourly","unavailable"\n'
        '"Q1 Metal","q1.metal","6,144.0 GiB","448 vCPUs","unavailable","$9 hourly"\n'
        '"Q1 Huge","q1.huge","1,024.0 GiB","128 vCPUs","$1,460.00 monthly","$9 hourly"\n'
    )
    with pytest.warns(InputWarning) as caught:
        catalogue = InstanceCatalogue.load(tmp_path / "prices.csv")
    found = {name: (entry.amounts()["cpu"], entry.price_per_hour) for name, entry in catalogue.items()}
    assert found == {"t3.nano": (1930, 0.0042), "q1.huge": (128_000, 2.0)}
    assert catalogue["q1.huge"].amounts()["memory"] == 2**40
    messages = " ".join(str(warning.message) for warning in caught)
    assert "skipped 1 instance type without a price or size: q1.metal" in messages
    assert "CPU credits can always use all vCPUs: t3.nano" in messages
    assert "the sizes of q1.huge are read as allocatable" in messages
    assert "names no period" not in messages


@pytest.mark.long
@pytest.mark.ci_cases(3)
@pytest.mark.parametrize(
    "ending",
    [
        '<row r="1048576"><c r="F1048576" s="0"/></row></sheetData>',
        '<row r="9"><c r="XFD9" s="0"/></row></sheetData>',
        '</sheetData><mergeCells count="1"><mergeCell ref="H1:XFD1048576"/></mergeCells>',
        '</sheetData><hyperlinks><hyperlink ref="H1:XFD1048576" location="A1"/></hyperlinks>',
    ],
)
def test_formatting_of_empty_cells_does_not_enlarge_a_sheet(workbook, ending):
    edited = io.BytesIO()
    with zipfile.ZipFile(workbook(Pods=PODS)) as source, zipfile.ZipFile(edited, "w") as target:
        for name in source.namelist():
            target.writestr(name, source.read(name).replace(b"</sheetData>", ending.encode()))
    assert list(Workload.load(io.BytesIO(edited.getvalue())).names) == ["web"]


def test_sheet_above_the_limit_of_cells_is_refused(workbook, monkeypatch):
    monkeypatch.setattr("k8slab.datasets.tables.workbooks._MAX_CELLS", 5)
    with pytest.raises(InputError, match="the sheet 'Pods' spans over 5 cells"):
        Workload.load(workbook(Pods=PODS))
