package api

var traceRoutes = []endpoint{}
