<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>io.github.lianadb</groupId>
    <artifactId>liana-spring-tests</artifactId>
    <version>0.1.0-SNAPSHOT</version>
  </parent>

  <artifactId>liana-spring-tests-boot2</artifactId>

  <properties>
    <spring-boot.version>2.7.18</spring-boot.version>
    <!-- Spring Boot 2.7 parses the classes of an application, and it rejects those of a later release. -->
    <maven.compiler.release>21</maven.compiler.release>
  </properties>
</project>
