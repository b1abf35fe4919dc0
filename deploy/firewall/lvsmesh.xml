<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>lvsmesh</short>
  <description>gRPC, lease heartbeats and VRRP adverts between lvsmesh agents.</description>
  <port protocol="tcp" port="7400"/>
  <port protocol="udp" port="7401"/>
  <protocol value="112"/>
</service>
