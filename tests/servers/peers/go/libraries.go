// Package example pins the libraries that the Go example of docs/use/clients.md imports. ../api.py runs it with this go.mod.
package example

import _ "google.golang.org/grpc"
