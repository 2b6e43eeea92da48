<file-rbac>
  <users><user><name>pump-7</name>
    <password>c2FsdHNhbHRzYWx0:100:Yh80zq1fMz7+N+gNEOsFDORo3ha45k+kHFwaT3dXF6cNJDe1oeNum23kQhU9Hkxkmtbhp84+Ji7tyuqg4glxfw==</password>
    <roles><id>pump</id></roles></user></users>
  <roles><role><id>pump</id><permissions>
    <permission><topic>up/${{username}}/#</topic><activity>PUBLISH</activity></permission></permissions></role></roles>
</file-rbac>
