"""The metrics that the frames of a run do not determine, by the file and the test that have their worked answers."""

WORKED = {
    "analysis/runtime/test_consistent_numbers.py": {
        "test_pod_that_waits_for_room_is_attempted_twice": "attempts",
        "test_only_jobs_that_are_not_retried_have_failed": "failed_jobs",
        "test_many_replica_years_do_not_overflow": "unavailable_mean",
        "test_load_goes_only_to_ready_pods": "overload_percent",
    },
    "analysis/runtime/test_first_start.py": {
        "test_later_harm_is_what_a_run_with_ready_replicas_has": (
            "unavailable_after_start_mean overload_after_start_percent"
        ),
    },
    "analysis/runtime/test_guardrails.py": {
        "test_start_of_a_replacement_is_unserved_even_beside_a_scale_up": "unserved_replicas_percent",
        "test_load_is_unserved_once": "unserved_load_percent",
        "test_running_pending_and_refused_pods_are_unfinished": "pods_unfinished",
        "test_completions_without_a_pod_are_unfinished": "completions_unfinished",
        "test_only_evictions_from_working_nodes_disrupt": "pods_disrupted",
        "test_replay_counts_the_unfinished_jobs_of_its_warmup_and_preempted_pods": "warmup_jobs_unfinished",
        "test_replica_hours_and_scaling_actions_follow_the_desired_replicas": "replica_hours",
        "test_downtime_is_the_time_without_any_serving_replica": "downtime_percent",
    },
    "analysis/runtime/test_job_fairness.py": {
        "test_unfinished_job_misses_its_deadline_only_when_that_has_passed": "deadline_misses",
    },
    "analysis/runtime/test_outcome_metrics.py": {
        "test_blocked_drains_are_those_that_began_and_never_finished": "blocked_drains",
    },
    "analysis/runtime/test_backlog_growth.py": {
        "test_rule_separates_overload_from_high_load_peaks_and_outages": "backlog_grows",
    },
    "simulation/call_graph/test_coupling.py": {
        "test_sequential_calls_add_up_and_parallel_calls_take_the_longest": (
            "end_to_end_mean end_to_end_p95 end_to_end_p99"
        ),
    },
    "analysis/call_graph/test_results.py": {
        "test_rejected_request_counts_as_a_timeout": "end_to_end_missed_percent end_to_end_failed_percent",
    },
    "analysis/measures/test_elasticity.py": {
        "test_metrics_of_a_worked_case": (
            "<name>elasticity_under_accuracy <name>elasticity_over_accuracy <name>elasticity_under_timeshare "
            "<name>elasticity_over_timeshare <name>elasticity_jitter"
        ),
    },
    "analysis/measures/test_energy.py": {
        "test_pods_share_idle_power_by_requests_and_the_rest_by_usage": "energy carbon"
    },
    "analysis/measures/test_response_time.py": {
        "test_replica_with_one_core_or_less_is_an_mm1_queue": (
            "<name>response_time_mean <name>response_time_p95 <name>response_time_p99 "
            "<name>response_time_missed_percent <name>response_time_unchecked_percent"
        ),
        "test_cpu_limit_is_a_quota_and_not_a_slower_core": "<name>response_time_throttled_periods_percent",
        "test_text_names_the_assumed_values_and_the_range_of_the_p99": (
            "<name>response_time_p99_low <name>response_time_p99_high"
        ),
    },
    "analysis/measures/test_traffic.py": {
        "test_bytes_and_cost_follow_the_placement": (
            "traffic_within_nodes traffic_between_nodes traffic_between_zones traffic_cost"
        ),
    },
    "experiments/test_guardrails.py": {
        "test_run_counts_the_nodes_that_its_policy_overfilled": "nodes_overfilled_by_policy",
        "test_load_without_requests_is_named_beside_the_overload": "unrequested_load_percent",
        "test_replay_shows_the_wait_of_a_job_that_never_started": "unstarted_wait_max",
    },
    "experiments/test_verdicts.py": {
        "test_stranded_jobs_are_counted": "jobs_stranded",
        "test_replicas_that_are_no_longer_desired_are_given_up": "replicas_given_up",
        "test_cordoned_capacity_is_a_share_of_the_time_and_the_cpu": "cordoned_percent",
    },
    "simulation/disruption/test_moves.py": {"test_downtimes_add_up_and_are_no_evictions": "move_downtime"},
    "simulation/overcommit/test_ratios.py": {
        "test_overload_is_a_share_of_the_time_in_which_nodes_run_pods": "nodes_overloaded_percent",
    },
    "simulation/pod_autoscaling/test_resizes.py": {
        "test_each_size_that_a_pod_never_got_counts_once": "resizes_unapplied",
    },
    "simulation/runtime/test_schedulers.py": {
        "test_two_schedulers_collide_on_the_last_room": "bind_conflicts scheduler_busy_percent",
    },
    "simulation/start_delays/test_rules.py": {
        "test_classes_follow_each_other_and_a_container_stays_warm": "idle_memory_gib_hours",
    },
    "simulation/health/test_serving.py": {
        "test_probes_rank_as_renewal_reward_says": "misrouted_traffic_percent",
    },
    "simulation/jobs/test_checkpoint_cost.py": {
        "test_useful_work_is_weighted_by_size_and_needs_no_checkpoints": "useful_work_percent",
    },
    "simulation/jobs/test_queues.py": {"test_metrics_of_a_small_schedule": "jain_share"},
    "simulation/node_autoscaling/test_interruptions.py": {
        "test_losses_do_not_depend_on_pods_that_have_not_arrived": "spot_pods_lost spot_pods_killed spot_work_lost",
    },
}
HAS_WORKED_TEST = {name for tests in WORKED.values() for names in tests.values() for name in names.split()}
