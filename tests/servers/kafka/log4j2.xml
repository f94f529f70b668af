<?xml version="1.0" encoding="UTF-8"?>
<!-- One log file per launch; tests/servers/kafka/broker waits for a line in it. -->
<Configuration status="WARN">
  <Appenders>
    <File name="log" fileName="${sys:kafka.logfile:-/dev/null}">
      <PatternLayout pattern="%d %p %c{1} %m%n"/>
    </File>
  </Appenders>
  <Loggers>
    <Root level="INFO"><AppenderRef ref="log"/></Root>
  </Loggers>
</Configuration>
