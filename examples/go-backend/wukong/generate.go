// Package wukong is the client for Wukong's HTTP API. Run "go generate ./..." to create it.
package wukong

//go:generate go run github.com/oapi-codegen/oapi-codegen/v2/cmd/oapi-codegen@v2.9.0 -generate types,client -package wukong -o client.gen.go ../../../docs/openapi.json
