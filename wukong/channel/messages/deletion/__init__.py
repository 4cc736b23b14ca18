"""Retention and erasure of messages, and their return from a backup."""
