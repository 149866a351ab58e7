"""Queue policies of papers. They use only what any allocation function can, so they also serve as examples."""
