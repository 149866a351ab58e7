"""The VerticalPodAutoscaler recommender: decaying histograms and the estimates derived from them."""
