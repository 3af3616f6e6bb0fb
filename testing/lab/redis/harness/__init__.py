"""Tests and benchmarks of the Redis protocol with real client programs. `../task` runs them."""
