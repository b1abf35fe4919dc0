# Real servers behind tunnels, which may be in another network than the directors. The first uses GUE, the others GRE.
fleet: { name: reference }
vips:
  - name: web
    addresses: [192.168.3.100]
    interface: eth0
    preference: [lvs-1, lvs-2]
    vrrp: { vrid: 51 }
pools:
  - name: web
    real_servers:
      - { address: 192.168.3.3, port: 80, forwarding: tunnel, tunnel: { kind: gue, port: 6080, checksum: csum } }
      - { address: 192.168.3.4, port: 80 }
    check: { kind: tcp }
services:
  - { name: web, vip: web, port: 80, scheduler: wrr, forwarding: tunnel, tunnel: { kind: gre }, pool: web }
