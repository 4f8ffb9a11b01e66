apiVersion: v2
name: ferrovia
description: Traefik-compatible reverse proxy and load balancer
type: application
version: 0.4.0
appVersion: 0.4.0
