"""What all reports share: the page, cautions, and tables as HTML, plain text and LaTeX."""
