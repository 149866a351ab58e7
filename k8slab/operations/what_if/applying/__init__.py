"""Apply manifests to a dump, including those that instruct Argo, Kueue, the descheduler or an autoscaler."""
