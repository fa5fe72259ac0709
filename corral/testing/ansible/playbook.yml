# The collection ngine_io.cloudstack, unchanged. A second run changes nothing: the play recap says changed=0.
#
#   eval "$(corral env)"; ansible-playbook playbook.yml                on a cloud that pretends, with the image `hello`
#   eval "$(corral env)"; ansible-playbook playbook.yml -e wanted=absent     takes it all back
- hosts: localhost
  gather_facts: false
  vars:
    wanted: present
    key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGk1n2RgRpNNwwZTnlEVMQy2fNWDSPBQMRoSpJqrTvKY me
  tasks:
    - name: What a machine needs
      when: wanted == "present"
      block:
        - ngine_io.cloudstack.cs_sshkeypair:
            name: laptop
            public_key: "{{ key }}"
        - ngine_io.cloudstack.cs_affinitygroup:
            name: web
            affinity_type: non-strict host anti-affinity
        - ngine_io.cloudstack.cs_domain:
            path: "{{ item }}"
          loop: [research, research/physics]
        - ngine_io.cloudstack.cs_account:
            name: marie
            domain: research/physics
            username: marie
            password: radium
            first_name: Marie
            last_name: Curie
            email: marie@example.com
        - ngine_io.cloudstack.cs_template:
            name: copy
            # Only the record is compared, so the file does not have to exist.
            url: file:///nonexistent/disk.raw
            format: RAW
            hypervisor: KVM
            os_type: Other Linux (64-bit)
            zone: here
            is_extractable: true
            is_routing: false
        - ngine_io.cloudstack.cs_zone_info:
            zone: here
          register: zones
        - ansible.builtin.assert:
            that: zones.zones[0].name == "here"

    - name: Machines
      ngine_io.cloudstack.cs_instance:
        name: "{{ item }}"
        display_name: Web server {{ item }}
        zone: here
        template: hello
        service_offering: tiny
        ssh_key: laptop
        affinity_groups: [web]
        group: web
        user_data: |
          #cloud-config
          packages: [nginx]
        tags:
          - { key: role, value: web }
        state: "{{ 'started' if wanted == 'present' else 'expunged' }}"
      loop: [web-1, web-2]

    - name: What became of it
      when: wanted == "present"
      block:
        - ngine_io.cloudstack.cs_instance_info:
            name: web-1
          register: found
        - ansible.builtin.assert:
            that:
              - found.instances[0].state == "Running"
              - found.instances[0].service_offering == "tiny"
              - found.instances[0].ssh_key == "laptop"
              - found.instances[0].affinity_groups == ["web"]
              - found.instances[0].tags[0].key == "role"

    - name: What machines needed
      when: wanted == "absent"
      block:
        - ngine_io.cloudstack.cs_affinitygroup: { name: web, state: absent }
        - ngine_io.cloudstack.cs_sshkeypair: { name: laptop, state: absent }
        - ngine_io.cloudstack.cs_template: { name: copy, zone: here, state: absent }
        - ngine_io.cloudstack.cs_account: { name: marie, domain: research/physics, state: absent }
        - ngine_io.cloudstack.cs_domain: { path: "{{ item }}", state: absent }
          loop: [research/physics, research]
