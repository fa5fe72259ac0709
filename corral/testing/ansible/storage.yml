# Manages storage with the unmodified collection ngine_io.cloudstack. A second run reports changed=0.
#
# Run it against `corral up --pretend`, after `eval "$(corral env)"`:
#
#   ansible-playbook storage.yml                     creates everything
#   ansible-playbook storage.yml -e wanted=changed   reverts the VM, and changes the volume and the pool
#   ansible-playbook storage.yml -e wanted=absent    removes everything
- hosts: localhost
  gather_facts: false
  vars:
    wanted: present
    # The key belongs to no Ceph cluster. With simulated VMs, Corral never connects to the monitor.
    pool_url: rbd://corral:AQAAAAAAAAAAABAA-_-_AAAAAAAAAAAAAAAAAA==@127.0.0.1/vms
    labels: [{key: team, value: shop}]
  tasks:
    - name: Create the pool, the VM, its snapshot and its volume
      when: wanted == "present"
      block:
        - ngine_io.cloudstack.cs_storage_pool:
            name: ceph
            zone: here
            storage_url: "{{ pool_url }}"
            scope: zone
            hypervisor: KVM
            capacity_bytes: 107374182400
            allocation_state: enabled
        - ngine_io.cloudstack.cs_disk_offering:
            name: flexible
            display_text: Any size, on shared storage
            customized: true
            storage_type: shared
            provisioning_type: thin
        - ngine_io.cloudstack.cs_instance:
            name: db
            zone: here
            template: hello
            service_offering: tiny
        - ngine_io.cloudstack.cs_vmsnapshot:
            name: installed
            zone: here
            vm: db
            tags: "{{ labels }}"
        - ngine_io.cloudstack.cs_volume:
            name: tables
            zone: here
            disk_offering: flexible
            size: 2
            tags: "{{ labels }}"
        - ngine_io.cloudstack.cs_volume:
            name: tables
            zone: here
            vm: db
            state: attached
        - ngine_io.cloudstack.cs_snapshot_policy:
            volume: tables
            vm: db
            interval_type: monthly
            schedule: "00:03:01"
            max_snaps: 3

    - name: Remove the policy, grow and detach the volume, tag the pool, and revert the VM
      when: wanted == "changed"
      block:
        - ngine_io.cloudstack.cs_snapshot_policy:
            volume: tables
            vm: db
            interval_type: monthly
            state: absent
        - ngine_io.cloudstack.cs_volume:
            name: tables
            zone: here
            size: 3
            state: detached
          register: volume
          failed_when: volume.size != 3221225472 or volume.attached is defined
        - ngine_io.cloudstack.cs_storage_pool:
            name: ceph
            zone: here
            storage_url: "{{ pool_url }}"
            storage_tags: [ssd]
        - ngine_io.cloudstack.cs_instance:
            name: db
            zone: here
            state: stopped
        - ngine_io.cloudstack.cs_vmsnapshot:
            name: installed
            zone: here
            vm: db
            state: revert

    - name: Remove everything
      when: wanted == "absent"
      block:
        - ngine_io.cloudstack.cs_storage_pool:
            name: ceph
            zone: here
            storage_url: "{{ pool_url }}"
            allocation_state: maintenance
        - ngine_io.cloudstack.cs_volume:
            name: tables
            zone: here
            state: absent
        - ngine_io.cloudstack.cs_vmsnapshot:
            name: installed
            zone: here
            vm: db
            state: absent
        - ngine_io.cloudstack.cs_instance:
            name: db
            zone: here
            state: expunged
        - ngine_io.cloudstack.cs_disk_offering:
            name: flexible
            state: absent
        # Corral deletes disks in the background, and removes a pool only when that is done.
        - ngine_io.cloudstack.cs_storage_pool:
            name: ceph
            zone: here
            state: absent
          register: removal
          until: removal is succeeded
          delay: 1
