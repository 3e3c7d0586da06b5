<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>swarmd</short>
  <description>Cluster management and overlay networks. Allow it only from the other nodes.</description>
  <port protocol="tcp" port="2377"/>
  <port protocol="udp" port="4789"/>
</service>
