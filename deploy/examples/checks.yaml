# Mail servers with several health checks. A failed server keeps its connections and gets no new ones. A new one waits for its first check,
# and a recovered one ramps up over a minute.
fleet:
  name: mail
vips:
  - name: mail
    addresses: [192.0.2.25]
    interface: eth0
    vrrp: { vrid: 25 }
pools:
  - name: mail
    real_servers:
      - { address: 192.0.2.31, port: 25 }
      - { address: 192.0.2.32, port: 25 }
      - { address: 192.0.2.33, port: 25 }
    check:
      - { kind: tcp, interval: 2s }
      - { kind: http, port: 8080, path: /healthz }
    on_failure: drain
    new_servers: down
    slow_start: 1m
    min_healthy: 1
services:
  - { name: smtp, vip: mail, port: 25, pool: mail }
