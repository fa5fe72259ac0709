<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent><groupId>zabra.testing</groupId><artifactId>parent</artifactId><version>1</version><relativePath>../../pom.xml</relativePath></parent>
  <artifactId>solr</artifactId>
  <packaging>pom</packaging>

  <properties>
    <solr.version>10.1.0</solr.version>
  </properties>

  <dependencies>
    <dependency>
      <groupId>org.apache.solr</groupId><artifactId>solr-test-framework</artifactId><version>${solr.version}</version>
    </dependency>
  </dependencies>
</project>
