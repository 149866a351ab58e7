"""Karpenter's rules: batching, disruption budgets and costs, consolidation and preference relaxation."""
