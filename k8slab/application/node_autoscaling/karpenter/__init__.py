"""The Karpenter controller: provisioning of NodeClaims for batches of pending pods, and node disruption."""
