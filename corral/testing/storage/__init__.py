"""Volumes, faults and drills, with a tiny emulated guest on local storage, a storage host and Ceph."""
