<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent><groupId>zabra.testing</groupId><artifactId>parent</artifactId><version>1</version><relativePath>../../pom.xml</relativePath></parent>
  <artifactId>hbase</artifactId>
  <packaging>pom</packaging>

  <properties>
    <!-- Untested with 3.0, some of whose modules could not be downloaded. -->
    <hbase.version>2.6.7</hbase.version>
  </properties>

  <dependencies>
    <dependency>
      <groupId>org.apache.hbase</groupId><artifactId>hbase-server</artifactId><version>${hbase.version}</version>
    </dependency>
  </dependencies>
</project>
