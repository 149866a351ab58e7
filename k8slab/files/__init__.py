"""Reading and writing files: text decoding, documents, tables and atomic output."""
