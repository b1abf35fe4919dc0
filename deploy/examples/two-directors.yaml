# Only two directors: losing either loses the quorum. The survivor holds the VIP anyway, if it reaches the router and no
# other host answers for the VIP. The risk is a split brain if the segment is partitioned with the router on both sides.
# Joining a third machine ends it.
fleet:
  name: example
vips:
  - name: web
    addresses: [192.168.3.100]
    interface: eth0
    preference: [lvs-1, lvs-2]
    arbiters: [192.168.3.1]    # optional: without a quorum, hold only while this router answers
    vrrp: { vrid: 51 }
pools:
  - name: web
    real_servers:
      - { address: 192.168.3.3, port: 80, weight: 1 }
      - { address: 192.168.3.4, port: 80, weight: 1 }
    check: { kind: tcp }
services:
  - { name: web, vip: web, port: 80, protocol: tcp, forwarding: dr, pool: web }
