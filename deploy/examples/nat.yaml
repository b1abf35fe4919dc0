# NAT: the real servers are in their own network, listen on another port, and route their replies through the VIP `inside`, which moves
# with the outside one. Their agents route only this service's replies that way.
fleet: { name: reference }
vips:
  - name: outside
    addresses: [192.0.2.100]
    interface: eth0
    preference: [lvs-1, lvs-2]
    vrrp: { vrid: 51 }
  - name: inside
    addresses: [10.0.0.1]
    interface: eth1
    preference: [lvs-1, lvs-2]
    vrrp: { vrid: 52 }
pools:
  - name: web
    real_servers:
      - { address: 10.0.0.3, port: 8080, weight: 3 }
      - { address: 10.0.0.4, port: 8080, weight: 3, upper_threshold: 1000, lower_threshold: 800 }
    check: { kind: tcp }
services:
  - { name: web, vip: outside, port: 80, forwarding: nat, gateway: inside, pool: web }
