"""The accounting records of Slurm: the output of `sacct`, and the job table of its database."""
