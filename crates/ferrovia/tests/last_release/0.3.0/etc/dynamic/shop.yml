http:
  routers:
    shop: {rule: Host(`shop.example`), service: shop, middlewares: [login]}
  middlewares:
    # ann, with the password "ferrovia"
    login: {basicAuth: {users: ["ann:$apr1$ferrovia$e6JbiqFXXeewQlFNuBGDu."]}}
  services:
    shop: {loadBalancer: {servers: [{url: "http://127.0.0.1:3000"}]}}
