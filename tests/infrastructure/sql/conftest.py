import pytest


@pytest.fixture
def sqlite_url(tmp_path):
    return f"sqlite:///{tmp_path}/lab.db"


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.servers)])
def url(request):
    """The URL of an empty database of each kind."""
    return request.getfixturevalue(f"{request.param}_url")
