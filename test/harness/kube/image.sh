image() {
	local work tags
	work=$(mktemp -d)
	tar -C "$1" -cf "$work/layer.tar" .
	printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=/usr/bin:/bin:/usr/sbin:/sbin"],%s},' \
		"$(dpkg --print-architecture)" "$2" >"$work/config.json"
	printf '"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' "$(sha256sum <"$work/layer.tar" | head -c 64)" >>"$work/config.json"
	tags=$(printf '"%s",' "${@:3}")
	printf '[{"Config":"config.json","RepoTags":[%s],"Layers":["layer.tar"]}]' "${tags%,}" >"$work/manifest.json"
	tar -C "$work" -c manifest.json config.json layer.tar | ctr -n k8s.io image import - >/dev/null
	rm -r "$work"
}
