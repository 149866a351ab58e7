"""What a plan says, for tests that look for a fact."""

import shlex


def said(plan):
    """Return everything that --verbose prints besides the tables and the commands."""
    notices = [notice.message for notice in (*plan.unevaluated, *plan.caveats)]
    return " ".join([*(line.strip() for line in plan.overview), *plan.explanations, *plan.notes, *notices])


def words_of(command):
    """Return the arguments of a command that may continue on further lines."""
    return shlex.split(command.replace("\\\n", ""))
