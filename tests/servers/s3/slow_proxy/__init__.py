"""A proxy that gives the S3 test server the latency of a distant store. `python3 -m slow_proxy --help` has its usage."""
