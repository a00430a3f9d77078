package apps

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// TestSystemS3: boto3 signs host, path, query and headers, and MinIO checks them. Each step ends through the entry
// as it does without it, those that MinIO refuses too.
func TestSystemS3(t *testing.T) {
	minio := needs.Program(t, "minio")
	s := newSite(t, "ingress s3.internal app {\nodd_paths\n}\n", "s3.internal")
	s.copy("s3.py")
	s.app.Start("env HOME=" + s.Dir() + " MINIO_ROOT_USER=tester MINIO_ROOT_PASSWORD=tester-secret MINIO_UPDATE=off" +
		" MINIO_CALLHOME_ENABLE=off MINIO_BROWSER=off " + minio + " server --quiet --address :8080 data")
	s.await("https://s3.internal/minio/health/cluster", "200")

	// Debian's Python has Debian's boto3.
	const client = "env -i AWS_EC2_METADATA_DISABLED=true HOME=. PYTHONUTF8=1 /usr/bin/python3 s3.py "
	direct := s.Run(scenario.Machine, "ip netns exec app "+client+"http://127.0.0.1:8080 direct")
	s.Want(direct, `^key ä/€%2F\?#&=;: True$`, `^key a//b: XMinio`, `^multipart: True$`, `^presigned: \(b'a b\+c'`,
		`^refused: SignatureDoesNotMatch$`)
	if diff := cmp.Diff(direct, s.pc.Run(client+"https://s3.internal entry")); diff != "" {
		t.Errorf("-without +with the entry:\n%s", diff)
	}
}
