package api

var accountsRoutes = []endpoint{}
