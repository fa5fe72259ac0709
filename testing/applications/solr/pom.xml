<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>zabra.applications</groupId>
  <artifactId>solr</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <properties>
    <solr.version>9.10.1</solr.version>
  </properties>

  <dependencies>
    <dependency>
      <groupId>org.apache.solr</groupId><artifactId>solr-test-framework</artifactId><version>${solr.version}</version>
    </dependency>
  </dependencies>
</project>
