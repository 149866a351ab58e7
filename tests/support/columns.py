"""The rule for the columns that a release adds."""


def assert_extends(columns, released):
    """New columns go last, except that `error` stays the last column of a sweep."""
    if released[-1] == "error":
        assert columns[-1] == "error"
        released = released[:-1]
    assert columns[: len(released)] == released
