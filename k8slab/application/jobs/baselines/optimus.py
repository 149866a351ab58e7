"""The allocation of Optimus."""

from dataclasses import dataclass

from k8slab.application.jobs.planning import ActiveJob, Capacity, Division, dominant_share, nodes_for, request, total


@dataclass(frozen=True)
class Optimus:
    """Each further pod goes to the job whose remaining time it shortens most. The queue "optimus", in rounds of 10 min.

    It follows Peng et al., "Optimus: An Efficient Dynamic Resource Scheduler for Deep Learning Clusters", EuroSys 2018.
    Every job first gets its fewest pods, in the queue's order. The differences from the paper are:

    - It knows the remaining work and the speed at each size, which the paper estimates from loss curves and samples.
    - A job has only workers and no parameter servers, and the placement policy chooses their nodes.

    Only elastic jobs have a choice of sizes. Other jobs run in the queue's order if they fit, and suspend later ones.
    """

    def __call__(self, jobs: list[ActiveJob], capacity: Capacity) -> dict[ActiveJob, int]:
        """Divide the capacity.

        Parameters
        ----------
        jobs : list of ActiveJob
            The running and the waiting jobs.
        capacity : Capacity
            The resources to divide.

        Returns
        -------
        dict
            The answer of an allocation function.
        """
        # A job that cannot run would hold back the rest for good.
        jobs = [job for job in jobs if job.size or capacity.could_run(job)]
        division = Division(capacity, jobs)
        sizes = {}
        for job in jobs:
            if division.grant(job, job.min_size):
                sizes[job] = job.min_size
        self._add_pods(sizes, division, capacity)
        capacity.follow(division.profile())
        return sizes

    def _add_pods(self, sizes: dict[ActiveJob, int], division: Division, capacity: Capacity) -> None:
        """Add one pod at a time to the job that gains most from it, while any job gains and finds room."""
        gains = {job: self.gain(job, size, capacity) for job, size in sizes.items() if size < job.max_size}
        while gains:
            job = max(gains, key=gains.__getitem__)
            is_granted = gains[job] > 0 and division.grant(job, sizes[job] + 1)
            if is_granted:
                sizes[job] += 1
            if is_granted and sizes[job] < job.max_size:
                gains[job] = self.gain(job, sizes[job], capacity)
            else:
                del gains[job]

    def gain(self, job: ActiveJob, size: int, capacity: Capacity) -> float:
        """Return the seconds that one more pod saves a job, divided by the pod's dominant share of the cluster.

        A subclass can override this with a prediction of its own.

        Parameters
        ----------
        job : ActiveJob
            The job.
        size : int
            Its number of pods so far.
        capacity : Capacity
            The resources to divide.

        Returns
        -------
        float
        """
        nodes = nodes_for(job, size + 1, capacity.nodes)
        if len(nodes) <= size:
            return 0.0
        before = job.speed_on(nodes[:size])
        after = job.speed_on(nodes)
        if after <= before:
            return 0.0
        saved_s = job.remaining_s * (1 / before - 1 / after) if before else float("inf")
        # The lower bound avoids a division by zero for a pod without requests.
        return float(saved_s) / max(dominant_share(request(job, 1), total(capacity)), 1e-12)
