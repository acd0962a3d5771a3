"""Tests in Rust that are larger than unit tests, and the file that lets pytest run all Rust tests."""
