"""Emulated Linux guests: on one host, on several hosts, and while their disks move."""
