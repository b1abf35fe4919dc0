# Events by mail, through an SMTP server with authentication, and to a webhook.
fleet:
  name: example
  notifications:
    mail:
      to: [ops@example.org, night@example.org]
      from: lvsmesh@example.org
      server: mail.example.org                            # port 587, the default for starttls
      tls: starttls
      user: lvsmesh
      password_file: /etc/lvsmesh/secrets/mail           # on each director; the first line
    webhooks:
      - url: https://alerts.example.org/lvsmesh
        # token_file: /etc/lvsmesh/secrets/alerts           # sent as a bearer token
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
services:
  - name: shop
    vip: shop
    port: 80
    pool: shop
