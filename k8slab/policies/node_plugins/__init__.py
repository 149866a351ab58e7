"""Per-node plugins: user functions of one node and one pod, which are compiled and run inside the placement kernels.

plugin    the decorators, and the plugin objects that the stepwise path calls
function  what a function reads, found from its bytecode
inputs    the attributes of `node` and `pod`, and the arrays that hold them
lifetimes when the pods of a node are expected to end
compiler  the callback that is generated around a function
shipped   Tetris, L2 norm, cosine and target load packing
stranded  the score of "least-stranded"; `stranded_0_2` has that of release 0.2.0
"""
