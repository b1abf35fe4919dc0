# Keys of recent releases that deploy/examples does not use. tests/upgrade/record adds them to the history.
fleet:
  name: reference
  no_quorum: auto
  ipvs: { notrack: true, connections: auto, ip_forward: all, sysctls: { values: [{ name: est_nice, value: 5 }] } }
vips:
  - name: web
    addresses: [192.168.3.100]
    interface: eth0
    attach: address
    labels: [{ address: 192.168.3.100, label: "eth0:web" }]
    vrrp: { vrid: 51, sources: [192.168.3.101] }
  - name: db
    addresses: [192.168.3.200]
    interface: eth0
    failover_set: db
    directors: [lvs-1]
    vrrp: { vrid: 52 }
  - { name: watched, addresses: [192.168.3.201], interface: eth0, trial: true, vrrp: { vrid: 53 } }
  - { name: gateway, addresses: ["fe80::1"], interface: eth0, attach: address, vrrp: { vrid: 54, version: 3 } }
  - name: router
    addresses: [10.9.0.1/24]
    interface: eth0
    attach: address
    keep_prefix: true
    vrrp: { vrid: 55 }
pools:
  - name: web
    check: { kind: tcp }
    suspect: false
    real_servers: [{ address: 10.0.0.3, port: 80 }]
  - name: shared
    check: { kind: tcp, port: 80 }
    new_servers: auto
    real_servers: [{ address: 192.168.3.3, port: 0 }]
services:
  - { name: mail, vip: db, port: 25, pool: shared }
  - { name: submission, vip: db, port: 587, pool: shared }
  - { name: web, vip: web, port: 80, forwarding: nat, source_nat: true, pool: web }
