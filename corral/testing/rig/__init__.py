"""The rig that all scenarios share: namespaces, hosts, Ceph, an API client and the list of scenarios."""
