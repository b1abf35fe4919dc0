# revision 15
# 192.168.3.3: drained by ada@desk (unverified): new kernel: 6.1
# 192.168.3.102: weight 7, set by ada@desk (unverified): slow disk
fleet:
  name: reference
  no_quorum: adaptive
  failback: never
  ipvs:
    connections: auto
vips:
- name: web
  addresses:
  - "192.168.3.100"
  interface: eth0
  attach: responder
  preference:
  - lvs-1
  - lvs-2
  vrrp:
    vrid: 51
    version: 2
    advert_interval: 1s
    priority: 100
    auth:
      pass: "1111"
    checksum: pseudo
    coexist: yield
    peers: multicast
pools:
- name: web
  real_servers:
  - address: "192.168.3.3"
    port: 80
    weight: 4
  - address: "192.168.3.102"
    port: 80
    weight: 3
  check:
    kind: tcp
    interval: 6s
    timeout: 3s
    retries: 3
    delay_before_retry: 3s
  min_healthy: 0
  new_servers: auto
services:
- name: web
  vip: web
  port: 80
  protocol: tcp
  scheduler: wlc
  forwarding: dr
  persistence: 50s
  pool: web
