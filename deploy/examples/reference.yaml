# A small cluster with one VIP and direct routing: two directors, one of which is also a real server, and one more real server.
fleet:
  name: reference

vips:
  - name: web
    addresses: [192.168.3.100]
    interface: eth0
    # The director that should hold the VIP where there is a choice; a VIP does not move back by itself.
    preference: [lvs-1, lvs-2]
    vrrp:
      vrid: 51
      version: 2
      advert_interval: 1s
      # One number for the whole fleet: a keepalived beside it sees no drop when the holder changes.
      priority: 100
      auth:
        pass: "1111"

pools:
  - name: web
    real_servers:
      - {address: 192.168.3.3, port: 80, weight: 3}
      - {address: 192.168.3.102, port: 80, weight: 3}
    check:
      kind: tcp
      interval: 6s
      timeout: 3s
      retries: 3
      delay_before_retry: 3s

services:
  - name: web
    vip: web
    port: 80
    protocol: tcp
    scheduler: wlc
    forwarding: dr
    # A client stays on its real server this long; 0s lets it alternate.
    persistence: 50s
    pool: web
