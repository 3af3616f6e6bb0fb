//! Tests that generate pages of `docs/reference`, and compare them. The metrics need servers, so their page is in `tests/reference`.

mod command_line;
mod configuration;
