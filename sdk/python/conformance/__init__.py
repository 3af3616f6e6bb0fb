"""The driver of the conformance suite; see sdk/conformance.md."""
