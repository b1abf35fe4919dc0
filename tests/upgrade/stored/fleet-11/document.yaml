# revision 1
# 192.168.3.3: drained by local/lvs-1: new kernel: 6.1
# 192.168.3.102: weight 7, set by local/lvs-1: slow disk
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
  preference: []
  vrrp:
    vrid: 51
    version: 2
    advert_interval: 1s
    priority: 200
    checksum: pseudo
    coexist: yield
    peers: multicast
pools:
- name: web
  real_servers:
  - address: "192.168.3.3"
    port: 80
    weight: 1
  - address: "192.168.3.102"
    port: 80
    weight: 1
  check: none
  min_healthy: 0
services: []
