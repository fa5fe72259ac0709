# Publishes a service with the unmodified collection ngine_io.cloudstack. A second run reports changed=0.
#
# Run it against `corral up --pretend`, after `corral set network.uplink eth1` and `eval "$(corral env)"`:
#
#   ansible-playbook networks.yml                    creates everything
#   ansible-playbook networks.yml -e wanted=absent   removes it again
- hosts: localhost
  gather_facts: false
  vars:
    wanted: present
    balanced: 203.0.113.20
    translated: 203.0.113.21
    labels: [{key: team, value: shop}]
  tasks:
    - name: Create the networks, addresses and VMs
      when: wanted == "present"
      block:
        - ngine_io.cloudstack.cs_vlan_ip_range:
            zone: here
            gateway: 203.0.113.1
            netmask: 255.255.255.0
            start_ip: 203.0.113.10
            end_ip: 203.0.113.29
            for_virtual_network: true
        - ngine_io.cloudstack.cs_network:
            name: shop
            zone: here
            network_offering: DefaultIsolatedNetworkOfferingWithSourceNatService
            gateway: 10.9.0.1
            netmask: 255.255.255.0
            network_domain: shop.internal
            tags: "{{ labels }}"
        - ngine_io.cloudstack.cs_ip_address:
            zone: here
            network: shop
            ip_address: "{{ item }}"
          loop: ["{{ balanced }}", "{{ translated }}"]
        - ngine_io.cloudstack.cs_securitygroup:
            name: admins
        - ngine_io.cloudstack.cs_instance:
            name: web
            zone: here
            template: hello
            service_offering: tiny
            networks: [shop]
            ip_address: 10.9.0.10
        - ngine_io.cloudstack.cs_instance:
            name: bastion
            zone: here
            template: hello
            service_offering: tiny
            security_groups: [admins]

    - name: Allow SSH from one range
      ngine_io.cloudstack.cs_securitygroup_rule:
        security_group: admins
        port: 22
        cidr: 198.51.100.0/24
        state: "{{ wanted }}"

    - name: Allow pings within the group
      ngine_io.cloudstack.cs_securitygroup_rule:
        security_group: admins
        type: egress
        protocol: icmp
        icmp_type: -1
        icmp_code: -1
        user_security_group: admins
        state: "{{ wanted }}"

    - name: Forward a port
      ngine_io.cloudstack.cs_portforward:
        zone: here
        ip_address: "{{ balanced }}"
        vm: web
        public_port: 2222
        private_port: 22
        tags: "{{ labels }}"
        state: "{{ wanted }}"

    - name: Open the forwarded port
      ngine_io.cloudstack.cs_firewall:
        zone: here
        ip_address: "{{ balanced }}"
        port: 2222
        cidrs: [198.51.100.0/24, 10.0.0.0/8]
        tags: "{{ labels }}"
        state: "{{ wanted }}"

    - name: Allow outgoing connections
      ngine_io.cloudstack.cs_firewall:
        zone: here
        network: shop
        type: egress
        protocol: all
        state: "{{ wanted }}"

    - name: Give the VM its own address
      ngine_io.cloudstack.cs_staticnat:
        zone: here
        ip_address: "{{ translated }}"
        vm: web
        state: "{{ wanted }}"

    - name: Balance a port
      ngine_io.cloudstack.cs_loadbalancer_rule:
        name: http
        ip_address: "{{ balanced }}"
        algorithm: roundrobin
        description: The shop
        public_port: 80
        private_port: 8080
        tags: "{{ labels }}"
        state: "{{ wanted }}"

    - name: Add a NIC
      ngine_io.cloudstack.cs_instance_nic:
        vm: bastion
        zone: here
        network: shop
        state: "{{ wanted }}"

    - name: Add the load balancer's members
      when: wanted == "present"
      block:
        - ngine_io.cloudstack.cs_loadbalancer_rule_member:
            name: http
            vms: [web]
        - ngine_io.cloudstack.cs_loadbalancer_rule_member:
            name: http
            vms: [web, bastion]

    - name: Remove the VMs, addresses and networks
      when: wanted == "absent"
      block:
        - ngine_io.cloudstack.cs_instance:
            name: "{{ item }}"
            zone: here
            state: expunged
          loop: [web, bastion]
        - ngine_io.cloudstack.cs_securitygroup:
            name: admins
            state: absent
        - ngine_io.cloudstack.cs_ip_address:
            zone: here
            ip_address: "{{ balanced }}"
            state: absent
        - ngine_io.cloudstack.cs_network:
            name: shop
            zone: here
            state: absent
        - ngine_io.cloudstack.cs_vlan_ip_range:
            zone: here
            start_ip: 203.0.113.10
            end_ip: 203.0.113.29
            state: absent
