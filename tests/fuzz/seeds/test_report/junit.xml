<?xml version="1.0" encoding="ISO-8859-1"?>
<testsuites><testsuite name="s" tests="3"><testcase classname="c" name="a" time="0.5" file="f" line="3"><failure message="m &lt; &#65;"><![CDATA[x]]> y</failure></testcase><testcase name="b"><skipped/></testcase><testcase name="c"><error/><system-out>o</system-out></testcase></testsuite></testsuites>
