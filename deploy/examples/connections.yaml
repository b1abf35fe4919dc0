# All IPVS settings. With `sync`, the holder sends its connections to the other directors, so that they survive a failover
# with any scheduler.
fleet:
  name: reference
  ipvs:
    sync: { interface: eth0 }
    timeouts: { tcp: 15m, tcp_fin: 2m, udp: 5m }
    sysctls:
      profile: recommended
      values:
        - { name: sync_period, value: 20 }
vips:
  - name: web
    addresses: [192.168.3.100]
    interface: eth0
    preference: [lvs-1, lvs-2]
    vrrp: { vrid: 51 }
pools:
  - name: web
    real_servers:
      - { address: 192.168.3.3, port: 0 }
      - { address: 192.168.3.102, port: 0 }
    check: { kind: tcp, port: 80 }
  - name: sip
    real_servers:
      - { address: 192.168.3.3, port: 5060 }
    check: { kind: udp }
services:
  # Every port of the VIP, each client on one real server.
  - { name: all, vip: web, port: 0, scheduler: wlc, persistence: 5m, persistence_netmask: 255.255.255.0, pool: web }
  # Packets marked by your own firewall rules.
  - { name: marked, vip: web, fwmark: 7, scheduler: sh, flags: [sh-port, sh-fallback], pool: web }
  # Calls by their Call-ID.
  - { name: sip, vip: web, port: 5060, protocol: udp, scheduler: rr, persistence: 1m, persistence_engine: sip, one_packet: true, pool: sip }
