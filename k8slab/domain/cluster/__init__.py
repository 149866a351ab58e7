"""What a cluster consists of: the columns of nodes and pods, resources, selectors, taints and devices."""
