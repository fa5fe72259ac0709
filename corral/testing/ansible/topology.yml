# Manages the zone, a pod, a cluster, a host and a service offering with the unmodified collection
# ngine_io.cloudstack. A second run reports changed=0.
#
# Run it against `corral up --pretend`, after `eval "$(corral env)"`:
#
#   ansible-playbook topology.yml                    creates and disables everything
#   ansible-playbook topology.yml -e wanted=absent   undoes that
- hosts: localhost
  gather_facts: false
  vars:
    wanted: present
    allocation: "{{ 'disabled' if wanted == 'present' else 'enabled' }}"
  tasks:
    - ngine_io.cloudstack.cs_zone:
        name: here
        network_type: Advanced
        state: "{{ allocation }}"
    - ngine_io.cloudstack.cs_host:
        name: 127.0.0.1
        zone: here
        allocation_state: "{{ allocation }}"
    - when: wanted == 'present'
      block:
        - ngine_io.cloudstack.cs_pod:
            name: rack
            zone: here
            gateway: 10.9.0.1
            netmask: 255.255.255.0
            start_ip: 10.9.0.10
        - ngine_io.cloudstack.cs_cluster:
            name: fast
            zone: here
            pod: rack
            hypervisor: KVM
            cluster_type: CloudManaged
            state: disabled
        - ngine_io.cloudstack.cs_pod:
            name: default
            zone: here
            state: disabled
        - ngine_io.cloudstack.cs_service_offering:
            name: tiny
            display_text: The smallest size
    - when: wanted == 'absent'
      block:
        - ngine_io.cloudstack.cs_cluster:
            name: fast
            zone: here
            state: absent
        - ngine_io.cloudstack.cs_pod:
            name: rack
            zone: here
            state: absent
