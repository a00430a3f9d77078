package routing

import (
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
)

const cloudMoto = "/var/cache/nodenet-test/moto-1"

// cloudAWS is a VPC in moto, with an instance for each node.
type cloudAWS struct {
	*cloudLab
	key, secret           string
	instances, interfaces []string
	tables                []string
}

func (c *cloudAWS) call(service, query string) string {
	c.T().Helper()
	version := map[string]string{"ec2": "2016-11-15", "iam": "2010-05-08"}[service]
	return c.Run("router", fmt.Sprintf("%s-m 60 --fail-with-body -u %s:%s --aws-sigv4 aws:amz:us-east-1:%s "+
		"-d Version=%s&Action=%s http://%s/", cloudCurl, c.key, c.secret, service, version, query, cloudAPI))
}

func (c *cloudAWS) field(xml, name string) string {
	c.T().Helper()
	return c.Match(xml, "<"+name+">([^<]+)<")
}

func (c *cloudAWS) create() {
	vpc := c.field(c.call("ec2", "CreateVpc&CidrBlock=192.168.0.0/16"), "vpcId")
	subnet := c.field(c.call("ec2", "CreateSubnet&CidrBlock=192.168.1.0/24&VpcId="+vpc), "subnetId")
	for i := 1; i <= c.nodes+1; i++ { // the last one is no node
		out := c.call("ec2", fmt.Sprintf("RunInstances&ImageId=ami-1&MinCount=1&MaxCount=1&SubnetId=%s&"+
			"PrivateIpAddress=192.168.1.1%d", subnet, i))
		c.instances = append(c.instances, c.field(out, "instanceId"))
		c.interfaces = append(c.interfaces, c.field(out, "networkInterfaceId"))
	}
	c.call("ec2", "AllocateAddress&Domain=vpc&Address="+cloudIP)
	for range 2 { // flannel#164
		c.tables = append(c.tables, c.field(c.call("ec2", "CreateRouteTable&VpcId="+vpc), "routeTableId"))
	}
	// A terminated instance has left its route (flannel#525).
	c.call("ec2", "CreateRoute&DestinationCidrBlock="+cloudPods+"&RouteTableId="+c.tables[1]+
		"&NetworkInterfaceId="+c.interfaces[c.nodes])
	c.call("ec2", "TerminateInstances&InstanceId.1="+c.instances[c.nodes])
}

// restrict makes moto verify signatures, and allow only what the policy in the manual does.
func (c *cloudAWS) restrict() {
	page, err := os.ReadFile("../../../docs/guides/cloud.md")
	c.must(err)
	c.call("iam", "CreateUser&UserName=nodenet")
	c.call("iam", "PutUserPolicy&UserName=nodenet&PolicyName=failover&PolicyDocument="+
		url.QueryEscape(c.Match(string(page), "```json\n([^`]+)")))
	out := c.call("iam", "CreateAccessKey&UserName=nodenet")
	c.key, c.secret = c.field(out, "AccessKeyId"), c.field(out, "SecretAccessKey")
	c.Run("router", cloudCurl+"-f -H Content-Type:text/plain -d 0 http://"+cloudAPI+"/moto-api/reset-auth")
	c.Want(c.Run("router", cloudCurl+"-u "+c.key+":wrong --aws-sigv4 aws:amz:us-east-1:ec2 "+
		"-d Version=2016-11-15&Action=DescribeAddresses -m 60 http://"+cloudAPI+"/"), "AuthFailure")
}

// follow makes the router do what moto's state says, and returns the nodes with the address and the route.
func (c *cloudAWS) follow() (address, route int) {
	node := func(xml string) int { return slices.Index(c.interfaces, c.field(xml, "networkInterfaceId")) + 1 }
	address = node(c.call("ec2", "DescribeAddresses"))
	c.Shell("router", fmt.Sprintf(`nft 'table ip elastic; delete table ip elastic; table ip elastic {
		chain in { type nat hook prerouting priority -100; ip daddr %s dnat to 192.168.1.1%d; }; }'`, cloudIP, address))
	route = node(c.call("ec2", "DescribeRouteTables&RouteTableId.1="+c.tables[0]))
	c.Want(c.call("ec2", "DescribeRouteTables&RouteTableId.1="+c.tables[1]), c.interfaces[route-1])
	c.Want(c.call("ec2", "DescribeInstances&InstanceId.1="+c.instances[route-1]), "<sourceDestCheck>false<")
	c.route(cloudPods, route)
	return address, route
}

// TestSystemCloudAWS: a service and the ingress work behind an Elastic IP address, which moves with the routes.
func TestSystemCloudAWS(t *testing.T) {
	needs.System(t, cloudMoto)
	needs.Program(t, "xmllint")
	c := &cloudAWS{cloudLab: cloudUp(t, 2), key: "mock", secret: "mock"}
	c.Background("router", "env -i AWS_EC2_METADATA_DISABLED=true MOTO_EC2_LOAD_DEFAULT_AMIS=false "+cloudMoto+
		"/bin/moto_server -H "+strings.Replace(cloudAPI, ":", " -p ", 1))
	c.Until("router", "ss -ltn", cloudAPI)
	c.create()
	c.restrict()
	c.start("aws", "ingress 8080 8443\ningress_address "+cloudIP, "nat_address "+cloudIP+"\nnetworks pods", func(i int) string {
		return fmt.Sprintf("AWS_EC2_METADATA_DISABLED=true\nAWS_ENDPOINT_URL=http://%s\nAWS_INSTANCE_ID=%s\n"+
			"AWS_REGION=us-east-1\nAWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\nAWS_ROUTE_TABLES=%s\n",
			cloudAPI, c.instances[i-1], c.key, c.secret, strings.Join(c.tables, " "))
	})
	hosts := []string{cloudIP, cloudIP + ":81"}
	for _, w := range c.web("--address " + cloudIP) {
		hosts = append(hosts, w.Addr+":81")
	}
	c.owner(1, cloudPods)
	first := c.owner(1, cloudIP)
	c.follow()
	c.reaches(hosts...)
	c.Until("outside", cloudCurl+"http://"+cloudIP+":81/", "203.0.113.10")
	c.Until(cloudNode(first), "nodectl status")

	c.Run("node1", "nodectl node drain "+cloudNode(first))
	if address, route := c.follow(); address == first || route == first {
		t.Fatalf("after the drain of node%d, the address is at node%d and the route at node%d", first, address, route)
	}
	c.reaches(hosts...)
	c.hides(c.secret)
}
