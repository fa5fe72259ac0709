<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>zabra.applications</groupId>
  <artifactId>storm</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <properties>
    <storm.version>2.8.3</storm.version>
  </properties>

  <dependencies>
    <dependency>
      <groupId>org.apache.storm</groupId><artifactId>storm-server</artifactId><version>${storm.version}</version>
    </dependency>
  </dependencies>
</project>
