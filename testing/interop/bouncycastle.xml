<?xml version="1.0" encoding="UTF-8"?>
<!--
  Bouncy Castle, which writes key stores and certificates for the differential tests of crates/tls.
  `./install bouncycastle` copies it into .cache/bouncycastle, so that it stays off ZooKeeper's class path.
-->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent><groupId>zabra.testing</groupId><artifactId>parent</artifactId><version>1</version></parent>
  <artifactId>bouncycastle</artifactId>
  <packaging>pom</packaging>

  <dependencies>
    <dependency><groupId>org.bouncycastle</groupId><artifactId>bcpkix-jdk18on</artifactId><version>1.87</version></dependency>
  </dependencies>
</project>
