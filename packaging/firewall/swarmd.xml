<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>swarmd</short>
  <description>Cluster management, overlay networks and the ingress. Allow it only from the other nodes.</description>
  <port protocol="tcp" port="2377"/>
  <port protocol="tcp" port="2378"/>
  <port protocol="udp" port="4789"/>
  <port protocol="udp" port="4790"/>
</service>
