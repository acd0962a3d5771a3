"""What all other parts use: output, paths, notes on exceptions, and the names of earlier releases."""
