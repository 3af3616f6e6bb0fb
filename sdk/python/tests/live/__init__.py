"""Tests that need a real server, and that the conformance suite cannot express."""
