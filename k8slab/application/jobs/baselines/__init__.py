"""Queue policies of papers. They use only what any allocation function can, so they also serve as examples.

To judge whether a job fits, they assume that each of its pods takes the first node that has room for it.
"""
