# Two web servers, with a spare as their sorry pool, and a maintenance page as the sorry pool of the spare.
fleet:
  name: example
vips:
  - name: shop
    addresses: [192.168.3.100]
    interface: eth0
    vrrp:
      vrid: 51
pools:
  - name: shop
    real_servers:
      - { address: 192.168.3.3, port: 80 }
      - { address: 192.168.3.4, port: 80 }
    check: { kind: http, path: /health }
    sorry: spare
    # quorum: 2                                         # the spare machine takes over as soon as one of the two is down
  - name: spare
    real_servers:
      - { address: 192.168.3.5, port: 80 }
    check: { kind: http, path: /health }
    sorry: closed
  - name: closed
    real_servers:
      - { address: 192.168.3.9, port: 80 }
services:
  - name: shop
    vip: shop
    port: 80
    pool: shop
