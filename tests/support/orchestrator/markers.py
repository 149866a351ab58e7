"""Users' data that is made of the names that k8slab's stored and sent forms use."""

from hypothesis import strategies as st

from k8slab.infrastructure.raft import codec

_COMMANDS = "intent arguments named at_ns by resources k8slab.quote save_pod remove_pods"
_SNAPSHOTS = "image format parts ClusterState Entities"
_MESSAGES = "term index data entry entries message cluster kind snapshot membership context"
_DOCUMENTS = "pod node labels metadata columns body name version removed inf -inf nan null lease log"
_TAGS = [name.removeprefix("_read_") for name in vars(codec._Decoder) if name.startswith("_read_")]
MARKERS = sorted({*f"{_COMMANDS} {_SNAPSHOTS} {_MESSAGES} {_DOCUMENTS}".split(), *_TAGS, "Pod", "Entry", "Snapshot"})

names = st.sampled_from(MARKERS)
json_values = st.recursive(
    names | st.integers(0, 3) | st.none(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(names, inner, max_size=3),
    max_leaves=8,
)
json_entries = st.dictionaries(names, json_values, max_size=6)
# Each marker as a key, with each kind of value, and all of them in one entry.
EXHAUSTIVE_ENTRIES = [
    *({name: value} for name in MARKERS for value in (name, [name, 0], {"format": 99, "resources": [name]})),
    {name: name for name in MARKERS},
]


def unlisted(listed, entry):
    """Return an item of `RaftState.log` without the keys that the listing has added to `entry`."""
    return {key: value for key, value in listed.items() if key in entry or key not in ("term", "index")}
