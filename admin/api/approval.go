package api

var approvalRoutes = []endpoint{}
