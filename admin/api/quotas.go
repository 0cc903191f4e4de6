package api

var quotasRoutes = []endpoint{}
