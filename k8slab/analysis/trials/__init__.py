"""The statistics, the text, the tables and the figure that all experiments share.

From trials to a text:

1. A result builds its `Trials`, with one `Metric` record for each column: label, unit, direction and guardrail. Without
   a stated metric, `effects` finds the outcomes that differ.
2. A `Pairing` gives each variant its baseline, and a `Contrast` has the means and tests of one metric under it. The
   contrasts of the question form a `Study`.
3. `standing` chooses the one difference of a contrast that the text quotes, and `findings` puts it into words. No
   sentence summarizes the other differences, because the table shows them better.
4. `answer` joins them with the result's own notes. `guardrail_sentence` alone decides what the favored gave up.
"""
