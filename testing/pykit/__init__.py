"""The library of the Python scenarios and benchmarks. Put `testing/` on `sys.path` to import it."""
