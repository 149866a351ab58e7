"""The linearizability checker against brute force, and on histories with known verdicts."""

from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.errors import InputError
from k8slab.simulation.raft.linearizability import Operation, check_linearizable, key_value_model, register_model
from k8slab.simulation.raft.rng import RandomStream


def naive_linearizable(history, model=key_value_model):
    """Try every order of the operations that returned, with any of those that did not."""
    closed = [op for op in history if op.returned is not None]
    pending = [op for op in history if op.returned is None]
    for chosen in range(2 ** len(pending)):
        some = closed + [op for index, op in enumerate(pending) if chosen >> index & 1]
        if any(explains(order, model) for order in permutations(some)):
            return True
    return False


def explains(order, model=key_value_model):
    state = ()
    for position, operation in enumerate(order):
        if any(later.returned is not None and later.returned < operation.invoked for later in order[position + 1 :]):
            return False
        state, answer = model(state, operation)
        if operation.returned is not None and operation.answer is not None and operation.answer != answer:
            return False
    return True


operations = st.builds(
    lambda kind, argument, answer, start, length, returns: Operation(
        1, kind, "x", argument, answer, start, start + length if returns else None
    ),
    st.sampled_from(["put", "append", "get"]),
    st.integers(1, 2),
    st.sampled_from([None, (), (1,), (2,), (1, 2), (2, 2)]),
    st.integers(0, 6),
    st.integers(0, 4),
    st.booleans(),
)


@given(st.lists(operations, max_size=5))
def test_checker_matches_brute_force(history):
    assert bool(check_linearizable(history)) == naive_linearizable(history)


# Few values, so that writes and swaps often leave the register unchanged.
values = st.integers(1, 2)
register_operations = st.builds(
    lambda asked, start, length: Operation(1, asked[0], "r", *asked[1:], start, start + length),
    st.one_of(
        st.tuples(st.just("write"), values, st.none()),
        st.tuples(st.just("read"), st.none(), values),
        st.tuples(st.just("cas"), st.tuples(values, values), st.sampled_from([None, True, False])),
    ),
    st.integers(0, 6),
    st.integers(0, 4),
)


@pytest.mark.long
@given(st.lists(register_operations, min_size=3, max_size=5))
def test_checker_matches_brute_force_for_register(history):
    assert bool(check_linearizable(history, register_model)) == naive_linearizable(history, register_model)


def good_history(seed, operations_=30):
    """Return operations that each took effect at one point within their interval. Some never returned."""
    rng = RandomStream(seed, "history")
    states, history, now = {"x": (), "y": ()}, [], 0
    for number in range(operations_):
        now += rng.between(1, 10)
        kind, key = rng.pick(("put", "append", "get", "cas")), rng.pick(("x", "y"))
        # Half of the swaps find what they expect.
        expected = states[key][0] if len(states[key]) == 1 and rng.chance(0.5) else -1
        argument = (expected, number) if kind == "cas" else number
        asked = Operation(number, kind, key, argument, None, 0, None)
        states[key], answer = key_value_model(states[key], asked)
        invoked, returned = now - rng.between(0, 15), now + rng.between(0, 15)
        history.append(asked._replace(answer=answer, invoked=invoked, returned=returned))
        if rng.chance(0.1):
            history[-1] = history[-1]._replace(answer=None, returned=None)
    return history


@pytest.mark.parametrize("seed", range(50))
def test_atomic_histories_are_linearizable(seed):
    history = good_history(seed)
    verdict = check_linearizable(history)
    assert verdict
    for key, order in verdict.order.items():
        assert explains([history[index] for index in order])
        returned = {i for i, op in enumerate(history) if op.key == key and op.returned is not None}
        assert returned <= set(order)


@pytest.mark.parametrize("seed", range(50))
def test_stale_read_is_not_linearizable(seed):
    history = good_history(seed)
    after = max(op.returned or op.invoked for op in history) + 100
    history += [
        Operation(90, "put", "x", 1000, (1000,), after, after + 1),
        Operation(91, "put", "x", 2000, (2000,), after + 2, after + 3),
        Operation(92, "get", "x", None, (1000,), after + 4, after + 5),
    ]
    verdict = check_linearizable(history)
    assert not verdict
    assert verdict.key == "x"


def test_unreturned_write_must_stay_visible_once_read():
    lost = Operation(1, "put", "x", 5, None, 0, None)
    seen = Operation(2, "get", "x", None, (5,), 10, 11)
    forgotten = Operation(2, "get", "x", None, (), 12, 13)
    assert check_linearizable([lost, seen])
    assert check_linearizable([lost, forgotten])
    assert not check_linearizable([lost, seen, forgotten])


def test_duplicated_append_is_not_linearizable():
    once = Operation(1, "append", "x", 5, (5,), 0, 10)
    assert not check_linearizable([once, Operation(2, "get", "x", None, (5, 5), 11, 12)])


def register_history(*rows):
    """Operations of (client, kind, argument, answer, invoked, returned)."""
    return [Operation(client, kind, "r", *rest) for client, kind, *rest in rows]


@pytest.mark.parametrize(
    ("good", "history"),
    [
        # Herlihy and Wing 1990, figure 1, for a register: a read beside a write may see it or not ...
        (True, [(1, "write", 1, None, 0, 10), (2, "read", None, (), 2, 3), (2, "read", None, 1, 5, 6)]),
        # ... but once a read has seen it, no later read returns the old value.
        (False, [(1, "write", 1, None, 0, 10), (2, "read", None, 1, 2, 3), (3, "read", None, (), 5, 6)]),
        (True, [(1, "write", 1, None, 0, 1), (2, "cas", (1, 2), True, 2, 3), (3, "read", None, 2, 4, 5)]),
        (False, [(1, "write", 1, None, 0, 1), (2, "cas", (1, 2), True, 2, 9), (3, "cas", (1, 3), True, 2, 9)]),
        (True, [(1, "write", 1, None, 0, 1), (2, "cas", (1, 2), True, 2, 9), (3, "cas", (1, 3), False, 2, 9)]),
        # The second write of 5 changes nothing at first, but explains the read if it is done after the 6.
        (
            True,
            [
                (1, "write", 5, None, 0, 1),
                (1, "write", 5, None, 2, 10),
                (2, "write", 6, None, 3, 9),
                (3, "read", None, 5, 11, 12),
            ],
        ),
        # A write that never returned may take effect late, or not at all.
        (True, [(1, "write", 1, None, 0, None), (2, "read", None, (), 5, 6), (2, "read", None, 1, 7, 8)]),
        (False, [(1, "write", 1, None, 5, None), (2, "read", None, 1, 1, 2)]),
    ],
)
def test_register_histories_have_known_verdicts(good, history):
    assert bool(check_linearizable(register_history(*history), register_model)) is good


def test_register_rejects_unknown_operation():
    with pytest.raises(InputError, match="unknown operation 'append': expected write, read or cas"):
        check_linearizable(register_history((1, "append", 1, None, 0, 1)), register_model)


@pytest.mark.long
def test_checker_handles_hundreds_of_concurrent_operations():
    """With fifty concurrent clients on one key, a search without memoization would not finish."""
    history = [Operation(n, "put", "x", n % 3, (n % 3,), n // 50 * 100, n // 50 * 100 + 90) for n in range(400)]
    assert check_linearizable(history)


@pytest.mark.parametrize(
    ("operation", "words"),
    [
        (Operation(1, "get", "x", None, (), 10, 9), "returned at 9, before its invocation at 10"),
        (Operation(1, "swap", "x", None, (), 0, 9), "unknown operation 'swap'"),
    ],
)
def test_invalid_history_is_rejected(operation, words):
    with pytest.raises(InputError, match=words):
        check_linearizable([operation])
