<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>test.quorate</groupId>
  <artifactId>v3-client</artifactId>
  <version>0</version>
  <prerequisites>
    <maven>3.10</maven>
  </prerequisites>
  <dependencies>
    <dependency>
      <groupId>io.etcd</groupId>
      <artifactId>jetcd-core</artifactId>
      <version>0.8.7</version>
    </dependency>
  </dependencies>
</project>
