"""What a plan says, for tests that look for a fact."""


def said(plan):
    """Return everything that --verbose prints besides the tables and the commands."""
    notices = [notice.message for notice in (*plan.unevaluated, *caveat_notices(plan))]
    return " ".join([*(line.strip() for line in plan.overview), *plan.explanations, *plan.notes, *notices])


def drained(plan):
    """Return the nodes that the script drains, in its order."""
    words = [word for line in plan.commands if line.startswith("kubectl drain") for word in line.split()[2:]]
    return [word for word in words if not word.startswith(("--", "\\"))]


def caveat_notices(answer):
    """Return the notices whose messages `caveats` gives, for their codes and counts."""
    related = [answer.unrelated.get(notice, notice) for notice in answer.notices]
    return [notice for notice in related if notice is not None and notice.message in answer.caveats()]
