# Every director announces the VIPs by BGP, and the router spreads the connections over them. Each director needs BIRD or FRR: see routing/.
fleet:
  name: example
  ipvs:
    sync: { interface: eth0 }                             # optional: keeps connections when the pool changes and the router then moves them
vips:
  - name: web
    addresses: [198.51.100.10, "2001:db8::10"]
    attach: routed
    routed:
      directors: [lvs-1, lvs-2, lvs-3]                    # default: all
      unserved: announce                                  # `withdraw` if another site announces the same addresses
      warm_up: 30s
pools:
  - name: web
    real_servers:
      - { address: 192.168.3.21, port: 80 }
      - { address: 192.168.3.22, port: 80 }
      - { address: "fd00:3::15", port: 80 }
      - { address: "fd00:3::16", port: 80 }
    check: { kind: tcp }
services:
  - { name: http, vip: web, port: 80, pool: web }         # the scheduler is mh, with mh-port and mh-fallback
