package relay

var ScanDecisions = scanDecisions
