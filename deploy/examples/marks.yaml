# A web shop on three ports of one VIP: the directors give packets to these ports the mark 7, and IPVS holds one entry for the mark, so a client
# who moves from http to https or to the websocket's port stays with the same real server. Needs the nft program on the directors.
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
      - { address: 192.168.3.3, port: 0, weight: 1 }      # 0: each packet keeps the port that it was sent to
      - { address: 192.168.3.4, port: 0, weight: 1 }
    check: { kind: tcp, port: 80 }
services:
  - name: shop
    vip: shop
    fwmark: 7
    protocol: tcp
    ports: [80, 443, 8000-8099]
    scheduler: wlc
    persistence: 300s
    pool: shop
