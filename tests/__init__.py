"""The Python tests and the benchmark. They share `rig`, and do not import each other."""
