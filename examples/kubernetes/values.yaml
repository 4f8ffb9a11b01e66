image: {repository: registry.example.org/ferrovia, tag: 0.4.0}
deployment: {imagePullSecrets: [{name: registry}]}

redirectToHttps: true

# Orders certificates from Let's Encrypt, for Ingresses that name the resolver `acme`.
acme:
  email: admin@example.org
