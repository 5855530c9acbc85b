package atlantistest

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
)

// RequireProvider is Terraform code that needs the provider of [ProviderMirror].
const RequireProvider = `terraform {
  required_providers {
    thing = { source = "example.com/acme/thing" }
  }
}
`

// RunAsProvider does not return if Terraform has started this test binary as the provider of [ProviderMirror].
// Call it before the tests.
func RunAsProvider() {
	if os.Getenv("ROLE") == "provider" {
		fmt.Fprintln(os.Stderr, serveProvider())
		os.Exit(1)
	}
}

// serveProvider is a Terraform provider without resources: plugin protocol 6, without TLS.
func serveProvider() error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Printf("1|6|tcp|%s|grpc\n", l.Addr())
	return grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		var response emptypb.Empty
		switch method, _ := grpc.MethodFromServerStream(stream); method {
		case "/plugin.GRPCController/Shutdown":
			os.Exit(0)
		case "/tfplugin6.Provider/GetProviderSchema":
			response.ProtoReflect().SetUnknown([]byte{0x0a, 2, 0x12, 0}) // provider { block {} }
		}
		return stream.SendMsg(&response)
	})).Serve(l)
}

// ProviderMirror creates a filesystem mirror with a provider in dir/mirror, and returns Terraform's variables for it.
// Each start of the provider appends to dir/runs.
func ProviderMirror(t testing.TB, dir string) []string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var data bytes.Buffer
	w := zip.NewWriter(&data)
	header := &zip.FileHeader{Name: "terraform-provider-thing_v1.0.0"}
	header.SetMode(0o755)
	f, err := w.CreateHeader(header)
	if err != nil {
		t.Fatal(err)
	}
	_, err = fmt.Fprintf(f, "#!/bin/sh\necho started >>'%s/runs'\nROLE=provider exec '%s'\n", dir, self)
	archive := fmt.Sprintf("%s/mirror/example.com/acme/thing/terraform-provider-thing_1.0.0_%s_%s.zip", dir, runtime.GOOS, runtime.GOARCH)
	config := fmt.Appendf(nil, "provider_installation {\n  filesystem_mirror { path = %q }\n}\n", dir+"/mirror")
	if err := errors.Join(err, w.Close(), os.MkdirAll(filepath.Dir(archive), 0o755),
		os.WriteFile(archive, data.Bytes(), 0o644), os.WriteFile(dir+"/terraformrc", config, 0o644)); err != nil {
		t.Fatal(err)
	}
	return []string{"TF_CLI_CONFIG_FILE=" + dir + "/terraformrc", "TF_DISABLE_PLUGIN_TLS=1"}
}
