"""What a plan says, for tests that look for a fact."""


def said(plan):
    """Return everything that --verbose prints besides the tables and the commands."""
    notices = [notice.message for notice in (*plan.unevaluated, *plan.caveats)]
    return " ".join([*(line.strip() for line in plan.overview), *plan.explanations, *plan.notes, *notices])
