"""What all plots share: namespaces, titles, ticks, overlays, sizes for papers and export."""
